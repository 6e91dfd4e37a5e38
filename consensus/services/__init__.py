"""What runs beside the user's machines: deduplication, events, time, the failure vote and checks.

Each folder has the services for one subject, and ``service`` has their interface. ``reports`` and
``descriptions`` have what they share: what members tell each other, and how a program is described.
"""
