"""The worker's side: :func:`hearth.serve`."""
