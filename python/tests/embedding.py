"""Programs that embed a name server, with Pyro's functions or with Hearth's. Each needs a network of its own.

usage: embedding.py Pyro4|Pyro5 pyro|hearth PROGRAM [ARGUMENT]

A program prints what it sees, as lines of `KEY: VALUE`.
"""

import ast
import atexit
import contextlib
import importlib
import multiprocessing.util
import os
import pickle
import re
import select
import signal
import socket
import sys
import threading
import time

family, tool, program, *arguments = sys.argv[1:]
IS_PYRO4 = family == "Pyro4"
HOST, URI, NAME = "10.7.0.2", "PYRO:lamp@localhost:4001", "Pyro.NameServer"

# Before the imports, so it runs after their exit handlers.
at_exit = contextlib.ExitStack()
atexit.register(at_exit.close)
pyro = importlib.import_module(family.replace("5", "5.api"))
naming = importlib.import_module("hearth" if tool == "hearth" else "Pyro4.naming" if IS_PYRO4 else "Pyro5.nameserver")
start, loop = (naming.startNS, naming.startNSloop) if IS_PYRO4 else (naming.start_ns, naming.start_ns_loop)
locate, config, forks = pyro.locateNS if IS_PYRO4 else pyro.locate_ns, pyro.config, multiprocessing.get_context("fork")
config.POLLTIMEOUT = 0.1


def outcome(call):
    """Returns the result, or the most specific class of the error that a program for Pyro can name."""
    try:
        return call()
    except Exception as error:
        error = pickle.loads(pickle.dumps(error))
        name = next(it.__name__ for it in type(error).__mro__[:-3] if not it.__module__.startswith("hearth"))
        number = getattr(error, "errno", None)
        return f"{name} {number} {error.strerror} {f'[Errno {number}]' in str(error)}" if number else name


def see(key, call):
    print(f"{key}: {outcome(call)}".replace("frozenset()", "set()"), flush=True)


def until(condition):
    while not condition():
        time.sleep(0.02)


def in_thread(work, *args, daemon=True):
    thread = threading.Thread(target=work, args=args, daemon=daemon)
    thread.start()
    return thread


def running(**options):
    uri, daemon, responder = start(**options)
    in_thread(daemon.requestLoop)
    if responder:
        responder.runInThread()
    return uri, daemon, responder


def call(method="count", *args, uri=f"PYRO:{NAME}@localhost:9090", **settings):
    with pyro.Proxy(uri) as proxy:
        for name, value in settings.items():
            setattr(proxy, name, value)
        return getattr(proxy, method)(*args)


def serves(**settings):
    return isinstance(outcome(lambda: call(**settings)), int)


def ask(port=9091):
    with socket.socket(type=socket.SOCK_DGRAM) as asker:
        asker.connect((HOST, port))
        asker.send(b"GET_NSURI")
        return asker.recv(100).decode()


@pyro.expose
class Lamp:
    def count(self):
        return 7


def loop_in_a_thread(ending):
    _, daemon, _ = start()
    over = threading.Event()
    thread = in_thread(daemon.requestLoop, lambda: not over.is_set(), daemon=False)
    see("count", call)
    daemon.shutdown() if ending == "shutdown" else over.set()
    thread.join()
    daemon.close(), daemon.close()
    see("afterwards", lambda: (serves(), daemon.nameserver, daemon._shutting_down))
    see("again", lambda: running() and call())


def started_by_a_thread_that_ends():
    in_thread(running).join()
    see("count", call)


def many_threads():
    names = running()[1].nameserver
    for thread in [in_thread(names.register, f"lamp.{number}", URI) for number in range(50)]:
        thread.join()
    see("count", call)


def own_event_loop():
    uri, daemon, responder = start(HOST)

    def work():
        while True:
            ready = select.select([responder, *daemon.sockets], [], [])[0]
            if responder in ready:
                responder.processRequest()
            if own := [it for it in ready if it in daemon.sockets]:
                daemon.events(own)

    in_thread(work)
    see("answers", lambda: (ask(), call(uri=uri)))
    at_exit.callback(time.sleep, 0.3)


def combined(moment):
    config.SERVERTYPE = "multiplex"
    daemon, other = start()[1], pyro.Daemon()
    uri = other.register(Lamp)
    if moment == "during the loop":
        in_thread(daemon.requestLoop), call(), time.sleep(0.2)
        daemon.combine(other)
    else:
        first, second = (other, daemon) if moment == "into another" else (daemon, other)
        first.combine(second)
        first.requestLoop(lambda: False)
        in_thread(first.requestLoop)
    see("counts", lambda: (call(), call(uri=uri)))


def without_a_loop():
    with start()[1]:
        see("serves", lambda: serves(_pyroTimeout=0.3 if tool == "pyro" else None))


def exits(how):
    daemon = running(storage="sql:names")[1]

    def keep_calling():
        while True:
            call(), daemon.nameserver.count()

    in_thread(keep_calling)
    at_exit.callback(see, "at the exit", lambda: (time.sleep(0.3), call(), daemon.nameserver.count()))
    see("count", call)
    exec(how)


def a_child_outlasts_the_last_line():
    daemon = start()[1]
    forks.Process(target=lambda: (time.sleep(0.5), see("count", call))).start()
    in_thread(daemon.requestLoop)


def a_child_exits():
    daemon = start()[1]
    daemon.nameserver.count()
    if not (pid := os.fork()):
        see("child", daemon.nameserver.count)
        sys.exit()
    os.waitpid(pid, 0)
    see("parent", daemon.nameserver.count)


def loop_in_a_child():
    config.SERVERTYPE = "multiplex"
    child = forks.Process(target=start()[1].requestLoop, daemon=True)
    child.start()
    see("count", call)
    child.join(0.5)
    see("runs", child.is_alive)


def all_in_a_child():
    child = forks.Process(target=loop)
    with open(os.devnull, "w") as nowhere, contextlib.redirect_stdout(nowhere):
        child.start()
    until(serves)
    child.terminate(), child.join()
    see("again", lambda: running() and call())


def goes_to_the_background():
    config.SERVERTYPE = "multiplex"
    daemon = start()[1]
    if os.fork():
        os._exit(0)
    see("loop", lambda: daemon.requestLoop(lambda: tool == "hearth"))


def the_loop_function(options, ending="Ctrl-C"):
    def is_waiting(thread):
        top = frame = sys._current_frames().get(thread.ident)
        while frame and frame.f_code.co_name != "requestLoop":
            frame = frame.f_back
        return frame and top.f_code.co_name == "select"

    def interrupt():
        main = threading.main_thread()
        until(lambda: is_waiting(main))
        signal.pthread_kill(main.ident, signal.SIGINT)
        # Python handles a signal that arrives just before a system call only after that call. SIGURG ends the call.
        until(lambda: not is_waiting(main) or signal.pthread_kill(main.ident, signal.SIGURG))

    if ending == "Ctrl-C":
        config.POLLTIMEOUT = 600
        signal.signal(signal.SIGURG, lambda *_: None)
        in_thread(interrupt)
        loop(**ast.literal_eval(options))
    else:
        thread = in_thread(loop)
        until(lambda: is_waiting(thread))
        at_exit.callback(time.sleep, 0.3)


def starts(text, with_place):
    def describe():
        uri, daemon, responder = running(**eval(f"dict({text})"))
        seen = [str(uri), daemon.locationStr, daemon.natLocationStr, daemon.sock.getsockname(), daemon.sock.family]
        if with_place:
            see("started at", lambda: (seen, daemon.nameserver.list()))
        return responder and f"{responder.locationStr} {responder.nsUri.location}"

    with socket.create_server(("127.0.0.1", 4000)), socket.socket(type=socket.SOCK_DGRAM) as taken, open("file", "w"):
        taken.bind(("", 4000))
        see("start", describe)


def attributes():
    uri, daemon, responder = running(host=HOST, nathost="gate", natport=1)
    original = importlib.import_module("Pyro4.naming" if IS_PYRO4 else "Pyro5.nameserver")
    models = getattr(original, start.__name__)(HOST, 0, bcport=0)
    objects = {"uri": uri, "daemon": daemon, "responder": responder, "nameserver": daemon.nameserver}
    for (label, own), model in zip(objects.items(), (*models, models[1].nameserver)):
        for name in (it for it in dir(model) if not it.startswith("_") and outcome(lambda: hasattr(model, it))):  # noqa: B023
            value = getattr(own, name, "absent") if name != "selector" else None
            print(f"{label}.{name}:", value if isinstance(value, (str, int, pyro.URI)) else callable(value))
    for key, what in {"object": daemon.nameserver, "id": NAME, "other id": "Pyro.Daemon"}.items():
        print(f"uriFor {key}:", daemon.uriFor(what), daemon.uriFor(what, nat=False))
    see("proxyFor", lambda: daemon.proxyFor(NAME, nat=False).count())
    see("sockets", lambda: [it.getsockname() for it in (*daemon.sockets, daemon.transportServer.sock, responder.sock)])
    see("responder", lambda: (responder.getPort(), responder.fileno() == responder.sock.fileno(), ask()))
    see("register", lambda: daemon.register(Lamp, "lamp").object)
    daemon.natLocationStr = "other:2"
    see("new location", lambda: daemon.uriFor(NAME))


def closed():
    _, daemon, responder = start(HOST)
    names, thread = daemon.nameserver, responder.runInThread()
    see("thread", lambda: (ask(), thread.join(0.2), thread.is_alive()))
    responder.close(), thread.join()
    daemon.requestLoop(lambda: False)
    see("answers", lambda: outcome(ask).startswith("PYRO:"))
    daemon.close()
    see("count", names.count)
    see("with", lambda: daemon.__enter__() is daemon)


def operations(serializer):
    config.SERIALIZER = serializer
    if IS_PYRO4:
        config.SERIALIZERS_ACCEPTED = {serializer}
    names = start()[1].nameserver
    for text in (
        "register('a', pyro.URI(URI), metadata=(it for it in 'x'))",
        "register('b', URI, True, {'y': 1}.keys())",
        "register('c', URI, metadata=frozenset())",
        "register('a', URI, safe=True)",
        "register('d', 'nonsense')",
        "register('d', URI, metadata='x')",
        "lookup('a') == pyro.URI(URI)",
        "lookup('c', True)[1:]",
        "lookup('absent')",
        "set_metadata('b', frozenset('z'))",
        "list(regex='[a-c]', return_metadata=True)",
        "list(regex=re.compile('A', re.I))",
        "list(metadata_all={'x'})" if IS_PYRO4 else "yplookup({'x'})",
        "remove(prefix='b')",
        "ping()",
        "absent",
    ):
        see(text.replace(": ", ":"), lambda text=text: eval(f"names.{text}", {**globals(), "names": names, "re": re}))


def constructors():
    def message(create):
        try:
            create().close()
        except TypeError as error:
            return "hearth.start_ns" in str(error) and "names start_ns"

    see("keywords", lambda: message(lambda: naming.NameServerDaemon(host="localhost", port=0)))
    see("positions", lambda: message(lambda: naming.NameServerDaemon("localhost", 0, None)))
    see("subclass", lambda: message(type("Own", (naming.NameServerDaemon,), {})))
    see("responder", lambda: message(lambda: naming.BroadcastServer(pyro.URI(URI), bcport=0)))


def assigns(statement):
    def refuse(*_, **__):
        raise ValueError("go away")

    uri, daemon, responder = start(HOST)
    see(
        "assignment", lambda: exec(statement, {**globals(), "daemon": daemon, "responder": responder, "refuse": refuse})
    )
    in_thread(daemon.requestLoop)
    see("serves anybody", lambda: serves(uri=uri))


def with_a_key():
    daemon = running(hmac=b"secret")[1]
    daemon._pyroHmacKey = "secret"
    see("serves", lambda: (daemon._pyroHmacKey, serves(), serves(_pyroHmacKey=b"secret"), daemon.nameserver.count()))


def configured(before, afterwards=""):
    exec(before)
    uri, daemon, responder = running(host=HOST) if "NS_BC" in before else running(enableBroadcast=False)
    exec(afterwards)
    names, inner = daemon.nameserver, daemon.uriFor(NAME, nat=False)
    see("place", lambda: (str(uri), daemon.sock.getsockname(), responder and ask(responder.getPort())))
    see("local", lambda: (names.register("lamp", URI), str(names.lookup("lamp"))))
    see("large", lambda: outcome(lambda: names.register("x" * 5000, URI)) and "fails")
    see(
        "client",
        lambda: serves(uri=inner) and (call("list", "l", uri=inner), outcome(lambda: call("lookup", "", uri=inner))),
    )
    config.reset(False)
    see("serves anybody", lambda: serves(uri=inner))


def pauses():
    config.COMMTIMEOUT = 3
    uri, daemon, _ = running()
    daemon.nameserver.register("lamp", URI)
    with pyro.Proxy(uri) as later:
        later._pyroTimeout = None
        later.ping()
        select.select([later._pyroConnection.sock], [], [])
    time.sleep(0.5)
    see("removed", lambda: daemon.nameserver.remove("lamp"))


globals()[program](*arguments)
