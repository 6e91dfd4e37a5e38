"""What ``.ci/run`` needs to select tests and to record their costs."""
