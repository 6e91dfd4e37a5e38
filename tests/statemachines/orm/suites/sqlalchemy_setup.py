"""Tells SQLAlchemy's dialect suite what SQLite supports. Both drivers get the same answers."""

import sqlalchemy.dialects.sqlite.provision  # noqa: F401
from sqlalchemy.testing import exclusions, provision
from sqlalchemy.testing.requirements import SuiteRequirements

SUPPORTED = """
    autocommit check_constraint_reflection computed_columns computed_columns_default_persisted
    computed_columns_reflect_persisted computed_columns_stored computed_columns_virtual ctes
    ctes_with_update_delete ctes_with_values date_historic datetime_historic datetime_literals
    dbapi_lastrowid emulated_lastrowid empty_inserts_executemany except_
    fk_constraint_option_reflection_ondelete_restrict
    fk_constraint_option_reflection_onupdate_restrict
    foreign_key_constraint_name_reflection foreign_key_constraint_option_reflection_ondelete
    foreign_key_constraint_option_reflection_onupdate indexes_with_expressions infinity_floats
    inline_check_constraint_reflection intersect isolation_level json_array_indexes json_type
    legacy_unconditional_json_extract mod_operator_as_percent_sign nullsordering
    order_by_collation percent_schema_names reflect_table_options reflects_pk_names regexp_match
    savepoints server_defaults expression_server_defaults supports_bitwise_and supports_bitwise_not
    supports_bitwise_or supports_bitwise_shift tuple_in tuple_in_w_empty
    unicode_ddl update_from view_column_reflection view_reflection views window_functions
    create_table_as table_ddl_if_exists index_ddl_if_exists
"""
# A group replicates one database: it has no ATTACH, and no temporary tables or views.
# SQLite itself lacks the last three.
UNSUPPORTED = """
    schemas temp_table_reflection temp_table_names temporary_tables temporary_views has_temp_table
    create_temp_table_as implicitly_named_constraints
    parens_in_union_contained_select_w_limit_offset
    parens_in_union_contained_select_wo_limit_offset
"""


class Requirements(SuiteRequirements):
    def get_order_by_collation(self, config):
        return "NOCASE"


for name in SUPPORTED.split():
    setattr(Requirements, name, property(lambda _: exclusions.open()))
for name in UNSUPPORTED.split():
    setattr(Requirements, name, property(lambda _: exclusions.closed()))


@provision.generate_driver_url.for_db("sqlite")
def _keep_the_url(url, driver, query):
    return url


@provision.post_configure_engine.for_db("sqlite")
def _attach_nothing(url, engine, follower):
    pass
