"""Name servers that run as children of a program: :func:`hearth.start_ns`, and those of the tests."""
