"""What all parts of the package use: sockets, threads, the Pyro in use, and the choice of a node."""
