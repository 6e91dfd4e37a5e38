"""A shop: FastAPI under gunicorn, with its state in a group of three members."""
