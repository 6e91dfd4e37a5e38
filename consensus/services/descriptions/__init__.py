"""Describes a program's machines and classes, for reports and for the check of a release."""
