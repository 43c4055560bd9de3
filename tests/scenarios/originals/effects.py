"""What a Pyro4 client can see of the configuration of a name server. Prints one line for each observation.

    effects.py PORT SECONDS

SECONDS is the longest wait for the server to close an idle connection.
"""

import select
import sys

import Pyro4


def attempt(call):
    """Returns the result of a call, or the class of its exception."""
    try:
        return call()
    except Exception as error:  # the class is the observation
        return type(error).__name__


def main(port, seconds):
    ns = Pyro4.locateNS("127.0.0.1", port)
    ns._pyroBind()
    received = []
    read = ns._pyroConnection.recv

    def counted(size):
        data = read(size)
        received.append(len(data))
        return data

    ns._pyroConnection.recv = counted
    ns.register("long", "PYRO:" + "o" * 5000 + "@h:1")
    received.clear()
    ns.lookup("long")
    print("COMPRESSION:", sum(received) < 2500)

    ns.register("elsewhere", "PYRONAME:x@h")
    print("NS_PORT:", ns.lookup("elsewhere"))

    select.select([ns._pyroConnection.sock], [], [], seconds)
    print("COMMTIMEOUT:", attempt(ns.count))

    daemon = Pyro4.Proxy("PYRO:Pyro.Daemon@127.0.0.1:%d" % port)
    print("SERVERTYPE:", "ultiplex" in daemon.info())

    with Pyro4.Proxy(ns._pyroUri) as other:
        uri = "PYRO:" + "o" * 40000 + "@h:1"
        print("MAX_MESSAGE_SIZE:", attempt(lambda: other.register("longer", uri)))
    for serializer in ["serpent", "json", "marshal", "msgpack"]:
        with Pyro4.Proxy(ns._pyroUri) as other:
            other._pyroSerializer = serializer
            print("SERIALIZERS_ACCEPTED:", serializer, attempt(lambda: other.count()))


if __name__ == "__main__":
    main(int(sys.argv[1]), float(sys.argv[2]))
