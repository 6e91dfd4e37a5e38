"""``AsgiMiddleware`` with real web frameworks and servers."""
