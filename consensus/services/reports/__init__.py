"""The reports that members exchange. Checks, time, versions and the switch depend on them."""
