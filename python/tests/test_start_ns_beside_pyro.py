"""The same programs, those of `embedding.py`, with Pyro's `start_ns` and with Hearth's."""

import importlib
import shlex
import subprocess
import sys
from pathlib import Path

import pytest
from differences import compare
from faults import both_pyros
from lab.isolation import run_script

import hearth

pytestmark = pytest.mark.full

KILLED = ("all_in_a_child", "goes_to_the_background")


@pytest.fixture
def check(pyro, tmp_path):
    """Compares all that a program sees. `differences` maps a key to its row in the manual and to both values."""

    def observe(tool, words, variables):
        command = [sys.executable, "-Wignore::DeprecationWarning", str(Path(__file__).with_name("embedding.py"))]
        # Without its rights, root may not use a port below 1024 either.
        command = shlex.join(["setpriv", "--bounding-set", "-all", *command, pyro, tool, *words])
        # The server of a process that is killed exits only after it.
        wait = "while pgrep -x hearthd > /dev/null; do sleep 0.1; done" * (words[0] in KILLED)
        script = f"{command} | cat; echo exit code: $PIPESTATUS\n{wait}\necho left: $(pgrep -x hearthd)"
        done = run_script(script, tmp_path / tool, **variables)
        print(tool, done.stdout, done.stderr, sep="\n")
        lines = done.stdout.splitlines()
        seen = dict(line.split(": ", 1) for line in lines if ": " in line)
        return {**seen, "output": [line for line in lines if ": " not in line]}, done.stderr

    def check(*words, differences=None, warning="", code=0, **variables):
        (oracle, _), (wrapper, errors) = (observe(tool, words, variables) for tool in ("pyro", "hearth"))
        assert oracle["exit code"] == str(code)
        for key in {**oracle, **wrapper, **(differences or {})}:
            print("comparing", key)
            compare(oracle.get(key), wrapper.get(key), (differences or {}).get(key))
        # The manual's row "the log": the server tells of each client that it refuses.
        errors = "".join(line for line in errors.splitlines() if " peer=" not in line)
        assert warning in errors if warning else errors == ""

    return check


@pytest.mark.parametrize(
    "words",
    [
        ["loop_in_a_thread", "shutdown"],
        ["loop_in_a_thread", "condition"],
        ["started_by_a_thread_that_ends"],
        ["many_threads"],
        ["own_event_loop"],
        *(["combined", moment] for moment in ("before the loop", "during the loop", "into another")),
        ["exits", "pass"],
        ["a_child_outlasts_the_last_line"],
        ["a_child_exits"],
        ["loop_in_a_child"],
        ["all_in_a_child"],
        ["the_loop_function", "{}", "exit"],
        ["the_loop_function", "{'host': '127.0.0.1'}"],
        ["the_loop_function", "{'host': '10.7.0.2', 'nathost': 'gate', 'natport': 1}"],
        ["the_loop_function", "{'unixsocket': 'socket'}"],
        *(["operations", serializer] for serializer in ("serpent", "json", "marshal", "msgpack")),
        ["assigns", "daemon._pyroHmacKey = None"],
        ["pauses"],
    ],
    ids=" ".join,
)
@both_pyros
def test_a_program_sees_no_difference(check, words):
    check(*words)


@pytest.mark.parametrize("how, code, text", [("sys.exit(7)", 7, ""), ("1 / 0", 1, "ZeroDivisionError")])
@both_pyros
def test_the_server_answers_until_the_program_has_exited(check, how, code, text):
    check("exits", how, code=code, warning=text)


@both_pyros
def test_without_a_loop(check):
    check("without_a_loop", differences={"serves": ("no request loop runs", "False", "True")})


@both_pyros
def test_a_program_that_goes_to_the_background(check):
    check("goes_to_the_background", differences={"loop": ("the program forks", "None", "OSError")})


#: Arguments, each with the difference that it shows. Port 4000 is in use, and `file` exists.
STARTS = {
    "": None,
    "host=''": None,
    "host='0.0.0.0', enableBroadcast=0": None,
    "host='::1', enableBroadcast=False": None,
    "host='::'": ("an IPv6 host", "[::]:9091 [::]:9090", "0.0.0.0:9091 [::]:9090"),
    "host=HOST, bchost=HOST, bcport=4001": None,
    "host=HOST, bchost=''": None,
    "nathost='gate', natport=0": None,
    "nathost='gate'": None,
    "unixsocket='socket'": None,
    "unixsocket='socket', host='localhost', port=1": None,
    "unixsocket='\\0abstract'": ("arguments", "None", "ValueError"),
    "unixsocket='', storage=''": None,
    "nathost='', natport=0": None,
    "storage='sql:names'": None,
    "storage='dbm:names' if IS_PYRO4 else None": None,
    "storage='rocksdb:names'": ("arguments", "ValueError", "None"),
    "host='127.0.0.1', port=4000": None,
    "host=HOST, bcport=4000": None,
    "port=80": None,
    "host='10.7.0.9'": None,
    "host='absent.invalid'": None,
    "unixsocket='file'": None,
    "unixsocket='absent/socket'": None,
    "natport=1": None,
    "unixsocket='socket', nathost='gate', natport=1": None,
    "storage='nonsense'": None,
    "port=70000": ("a failed start", "OverflowError", "ValueError"),
    "storage='sql:absent/names'": ("a failed start", "OperationalError", "OSError"),
}


@pytest.mark.parametrize("arguments", STARTS)
@both_pyros
def test_a_start_succeeds_or_fails_alike(check, arguments):
    difference = STARTS[arguments]
    starts_once = difference and difference[0] == "arguments"
    check("starts", arguments, "" if starts_once else "with the place", differences={"start": difference})


@both_pyros
def test_each_public_attribute(check, pyro):
    row = "other attributes"
    methods = "annotations clientDisconnect handleRequest housekeeping resetMetadataCache serveSimple unregister"
    methods += " validateHandshake" + " methodcall_error_handler" * (pyro == "Pyro5")
    values = "cleaner_thread create_single_instance_lock housekeeper_lock objectsById streaming_responses"
    differences = {
        **{f"daemon.{name}": (row, "True", "absent") for name in methods.split()},
        **{f"daemon.{name}": (row, "False", "absent") for name in values.split()},
        **{f"nameserver.{name}": (row, "False", "absent") for name in ("lock", "storage")},
        "responder.TransportServerAdapter": (row, "True", "absent"),
        "register": ("`daemon.register`", "lamp", "TypeError"),
    }
    check("attributes", differences=differences)


@both_pyros
def test_closed_objects(check):
    differences = {
        "answers": ("the broadcast server is closed", "False", "True"),
        "count": ("the daemon is closed", "1", "ConnectionClosedError"),
        "with": ("the daemon is closed", "PyroError", "True"),
    }
    check("closed", differences=differences, warning="enableBroadcast=False")


@both_pyros
def test_the_constructors_name_the_way(check):
    keys = ["keywords", "positions", "subclass", "responder"]
    check("constructors", differences=dict.fromkeys(keys, ("the constructors", "None", "names start_ns")))


@pytest.mark.parametrize("statement", ["daemon._pyroHmacKey = b'key'", "daemon.validateHandshake = refuse"])
@both_pyros
def test_nobody_is_served_whom_the_program_wants_to_keep_out(check, pyro, statement):
    if pyro == "Pyro5" and "Key" in statement:
        check("assigns", statement, warning="hmac=")
    else:
        check("assigns", statement, differences={"assignment": ("setting a key or a check", "None", "ValueError")})


@pytest.mark.parametrize(
    "statement",
    [
        "daemon.housekeeping = dict",
        "daemon.clientDisconnect = id",
        "daemon.annotations = dict",
        "daemon.nameserver.lock = None",
        "responder.nsUri = pyro.URI(URI)",
    ],
)
@both_pyros
def test_a_hook_is_not_ignored_in_silence(check, statement):
    check("assigns", statement, warning="has no effect")


@both_pyros
def test_a_key(check, pyro):
    if pyro == "Pyro4":
        check("with_a_key")
    # Only Pyro's command line programs read it.
    check("configured", "os.environ['PYRO_HMAC_KEY'] = 'secret'; config.NS_PORT = 4001")


#: Another value for each item that is not a boolean. Those of TLS count only together, and have a test of their own.
VALUES = {
    "BROADCAST_ADDRS": "10.7.0.2",
    "COMMTIMEOUT": 300,
    "DILL_PROTOCOL_VERSION": 2,
    "HOST": "10.7.0.2",
    "ITER_STREAM_LIFETIME": 5,
    "ITER_STREAM_LINGER": 5,
    "JSON_MODULE": "simplejson",
    "LOGFILE": "other.log",
    "LOGLEVEL": "DEBUG",
    "MAX_MESSAGE_SIZE": 4e3,
    "MAX_RETRIES": 2,
    "NATHOST": "gate",
    "NATPORT": 4001,
    "NS_AUTOCLEAN": 300,
    "NS_BCHOST": "10.7.0.2",
    "NS_BCPORT": 4001,
    "NS_HOST": "elsewhere",
    "NS_LOOKUP_DELAY": 1,
    "NS_PORT": 4001,
    "PICKLE_PROTOCOL_VERSION": 2,
    "POLLTIMEOUT": 1,
    "PREFER_IP_VERSION": 6,
    "SERIALIZER": "json",
    "SERIALIZERS_ACCEPTED": {"pickle"},
    "SERVERTYPE": "multiplex",
    "THREADPOOL_SIZE": 20,
    "THREADPOOL_SIZE_MIN": 1,
}
CONFIGS = {pyro: importlib.import_module(pyro).config for pyro in ("Pyro4", "Pyro5")}
ITEMS = [(pyro, item) for pyro, config in CONFIGS.items() for item in config.__slots__ if not item.startswith("SSL")]
LIMITED = "`daemon.nameserver`"


@pytest.mark.parametrize("pyro, item", ITEMS)
def test_each_item_of_the_configuration(check, pyro, item):
    default = getattr(CONFIGS[pyro], item)
    statement = f"config.{item} = {not default if isinstance(default, bool) else VALUES[item]!r}"
    if item == "NATPORT":
        statement += "; config.NATHOST = 'gate'"
    if item == "PREFER_IP_VERSION":
        statement += "; config.HOST = '::1'"
    differences = {"large": (LIMITED, "None", "fails")} if item == "MAX_MESSAGE_SIZE" else {}
    warning = f"{item} has no effect" if item in ("DETAILED_TRACEBACK", "THREADPOOL_SIZE") else ""
    check("configured", statement, differences=differences, warning=warning)


@both_pyros
def test_the_configuration_counts_and_not_the_environment(check):
    variables = {"PYRO_NATHOST": "gate", "PYRO_NS_PORT": "4001", "PYRO_POLLTIMEOUT": "1"}
    check("configured", "config.NATHOST = None", "config.SERIALIZER = 'marshal'", **variables)


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    folder = tmp_path_factory.mktemp("certificates")
    (folder / "other").mkdir()
    for words in (["init"], ["node", "ns"], ["client", "user"]):
        for place in (folder, folder / "other"):
            subprocess.run([hearth.program("nsctl"), "certs", *words], cwd=place, check=True, capture_output=True)
    for name in ("ns", "user"):
        words = f"openssl pkcs8 -topk8 -in {name}-key.pem -out {name}-locked.pem -passout pass:word".split()
        subprocess.run(words, cwd=folder, check=True)
    return folder


DEMAND = {"REQUIRECLIENTCERT": 1, "CACERTS": "ca.pem"}
TLS = {
    "no CA": {},
    "a CA": {"CACERTS": "ca.pem"},
    "a password": {"CACERTS": "ca.pem", "SERVERKEY": "ns-locked.pem", "SERVERKEYPASSWD": b"word"},
    "a client certificate": {
        **DEMAND,
        "CLIENTCERT": "user.pem",
        "CLIENTKEY": "user-locked.pem",
        "CLIENTKEYPASSWD": "word",
    },
    "no client certificate": DEMAND,
    "no accepted certificate": {**DEMAND, "CACERTS": "other/ca.pem"},
}


@pytest.mark.parametrize("case", TLS)
@both_pyros
def test_tls(check, certificates, case):
    # Pyro5 does not know this variable, and no longer looks at the environment.
    lines = ["config.SSL = True", "os.environ['PYRO_HMAC_KEY'] = ''"]
    for item, value in {"SERVERCERT": "ns.pem", "SERVERKEY": "ns-key.pem", **TLS[case]}.items():
        lines.append(f"config.SSL_{item} = {f'{certificates}/{value}' if '.pem' in str(value) else value!r}")
    differences = {
        "local": (LIMITED, "(None, 'PYRO:lamp@localhost:4001')", "ConnectionClosedError"),
        "large": (LIMITED, "None", "fails"),
    }
    check("configured", "\n".join(lines), differences=differences if "accepted" in case else {})
