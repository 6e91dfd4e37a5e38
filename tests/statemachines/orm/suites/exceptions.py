"""The tests that pass with ``sqlite3`` and not on the replicated database, by their reason."""

EXCEPTIONS = {
    "Their foreign keys refer to columns that are not unique. SQLite accepts rows in such a table "
    "only while foreign keys are off, which is the default of sqlite3 but not of the group.": [
        "UnicodeSchemaTest.test_col_targeting",
        "UnicodeSchemaTest.test_insert",
        "UnicodeSchemaTest.test_reflect",
        "UnicodeSchemaTest.test_repr",
    ],
}
