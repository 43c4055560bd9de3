"""The client of the name server: :func:`hearth.connect`, and the waits and watches."""
