"""The tests that fail only on the replicated database, by their reason."""

EXCEPTIONS = {
    "Their foreign keys refer to columns that are not unique. SQLite accepts rows in such a table "
    "only while foreign keys are off, which is the default of sqlite3 but not of the group.": [
        "UnicodeSchemaTest.test_col_targeting",
        "UnicodeSchemaTest.test_insert",
        "UnicodeSchemaTest.test_reflect",
        "UnicodeSchemaTest.test_repr",
    ],
    "They recognize a streaming cursor only if the driver is one of SQLAlchemy's own. They run "
    "only with asyncio.": [
        "ServerSideCursorsTest.test_conn_option",
        "ServerSideCursorsTest.test_ss_cursor_status[for_update_expr]",
        "ServerSideCursorsTest.test_ss_cursor_status[global_expr]",
        "ServerSideCursorsTest.test_ss_cursor_status[global_string]",
        "ServerSideCursorsTest.test_ss_cursor_status[global_text]",
        "ServerSideCursorsTest.test_ss_cursor_status[stmt_option]",
        "ServerSideCursorsTest.test_ss_cursor_status[text_ss_option]",
    ],
}
