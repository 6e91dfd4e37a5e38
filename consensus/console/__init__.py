"""The web console of a group (``app``), and the group of ``raftyard dev`` (``development``).

``assets`` has the pages. kvstore's console also uses ``files`` and the styles and helpers in
``shared``.
"""
