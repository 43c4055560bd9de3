//! The command lines of `pyro4-nsc` and `pyro5-nsc`.

use hearth_originals::{Argument, CommandLine, Opt, Parser};

pub(super) const PYRO4: CommandLine = CommandLine {
    program: "pyro4-nsc",
    parser: Parser::Optparse,
    options: &[
        HELP,
        HOST,
        PORT,
        UNIXSOCKET,
        Opt::new("-k", "--key", Argument::Text),
        VERBOSE,
    ],
    commands: &[
        "register",
        "remove",
        "removematching",
        "list",
        "listmatching",
        "lookup",
        "listmeta_all",
        "listmeta_any",
        "setmeta",
        "ping",
    ],
    usage: "\
Usage: pyro4-nsc [options] command [arguments]
Commands: register remove removematching lookup list listmatching
          listmeta_all listmeta_any setmeta ping
",
    help: "\
Usage: pyro4-nsc [options] command [arguments]
Commands: register remove removematching lookup list listmatching
          listmeta_all listmeta_any setmeta ping

Options:
  -h, --help            show this help message and exit
  -n HOST, --host=HOST  hostname of the NS
  -p PORT, --port=PORT  port of the NS (or bc-port if host isn't specified)
  -u UNIXSOCKET, --unixsocket=UNIXSOCKET
                        Unix domain socket name of the NS
  -k KEY, --key=KEY     the HMAC key to use (deprecated)
  -v, --verbose         verbose output
",
};

pub(super) const PYRO5: CommandLine = CommandLine {
    program: "pyro5-nsc",
    parser: Parser::Argparse,
    options: &[HELP, HOST, PORT, UNIXSOCKET, VERBOSE],
    commands: &[
        "list",
        "lookup",
        "register",
        "remove",
        "removematching",
        "listmatching",
        "yplookup_all",
        "yplookup_any",
        "setmeta",
        "ping",
    ],
    usage: "\
usage: pyro5-nsc [-h] [-n HOST] [-p PORT] [-u UNIXSOCKET] [-v]
                 {list,lookup,register,remove,removematching,listmatching,yplookup_all,yplookup_any,setmeta,ping}
",
    help: "\
usage: pyro5-nsc [-h] [-n HOST] [-p PORT] [-u UNIXSOCKET] [-v]
                 {list,lookup,register,remove,removematching,listmatching,yplookup_all,yplookup_any,setmeta,ping}

Pyro name server control utility.

positional arguments:
  {list,lookup,register,remove,removematching,listmatching,yplookup_all,yplookup_any,setmeta,ping}

options:
  -h, --help            show this help message and exit
  -n HOST, --host HOST  hostname of the NS
  -p PORT, --port PORT  port of the NS (or bc-port if host isn't specified)
  -u UNIXSOCKET, --unixsocket UNIXSOCKET
                        Unix domain socket name of the NS
  -v, --verbose         verbose output
",
};

const HELP: Opt = Opt::new("-h", "--help", Argument::Help);
const HOST: Opt = Opt::new("-n", "--host", Argument::Text);
const PORT: Opt = Opt::new("-p", "--port", Argument::Int);
const UNIXSOCKET: Opt = Opt::new("-u", "--unixsocket", Argument::Text);
const VERBOSE: Opt = Opt::new("-v", "--verbose", Argument::None);
