"""The web front end of the ticket service. It keeps no state."""

import os

from flask import Flask, redirect, render_template_string, request
from tickets import Tickets

from consensus import ProposalDropped, QueueFull, ReadFailed, Refused, SyncClient, proxy

PAGE = """<!doctype html>
<title>Tickets</title>
<form method="post" action="/reserve">
  <label>Seat <input name="seat" type="number" required></label>
  <label>Guest <input name="guest" required></label>
  <button>Reserve</button>
</form>
{% for ticket in taken %}
<form method="post" action="/pay/{{ ticket.seat }}">
  <p>Seat {{ ticket.seat }}: {{ ticket.guest }}
  {% if ticket.paid %}(paid){% else %}<button>Pay</button>{% endif %}
</form>
{% endfor %}"""

client = SyncClient(os.environ["RAFTYARD_ENDPOINTS"], secret=os.environ.get("RAFTYARD_SECRET"))
tickets = proxy(client, Tickets, timeout_s=60)
app = Flask(__name__)


@app.get("/")
def index():
    return render_template_string(PAGE, taken=tickets.taken())


@app.post("/reserve")
def reserve():
    tickets.reserve(request.form.get("seat", 0, type=int), request.form["guest"])
    return redirect("/", 303)


@app.post("/pay/<int:seat>")
def pay(seat):
    tickets.pay(seat)
    return redirect("/", 303)


@app.errorhandler(Refused)
@app.errorhandler(ProposalDropped)
@app.errorhandler(ReadFailed)
def failed(error):
    headers = {"Content-Type": "text/plain"}
    if isinstance(error, QueueFull):
        return f"{error}\n", 429, headers | {"Retry-After": "1"}
    return f"{error}\n", 409 if isinstance(error, Refused) else 503, headers
