"""Names that last while a program runs: :func:`hearth.publish` and :func:`hearth.elect`."""
