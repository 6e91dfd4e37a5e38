"""Tests for Django's own runner, which ``test_django.py`` starts."""

from contextlib import nullcontext
from datetime import UTC, date, datetime
from uuid import UUID

from django.db import IntegrityError, connection, transaction
from django.db.migrations.executor import MigrationExecutor
from django.db.models import F, Func, StdDev
from django.db.models.functions import MD5, Random, TruncDate
from django.test import TransactionTestCase

from examples.django_site.notes.models import Comment, Note


class Cases(TransactionTestCase):
    available_apps = ("examples.django_site.notes",)

    def setUp(self):
        self.note = Note.objects.create(title="first")
        Comment.objects.create(note=self.note, text="kept")

    def test_a_rebuild_keeps_the_rows_that_refer_to_the_table(self):
        for name in ("0001_initial", "0002_longer_titles"):
            MigrationExecutor(connection).migrate([("notes", name)])
            self.assertEqual(Comment.objects.get().note, self.note)

    def test_foreign_keys_are_checked_at_the_commit(self):
        with self.assertRaises(IntegrityError), transaction.atomic():
            Comment.objects.update(note_id=self.note.id + 1)
            updated = True
        self.assertTrue(updated)
        self.assertEqual(Comment.objects.get().note, self.note)

    def test_checks_cannot_be_turned_off_or_on_within_a_transaction(self):
        with transaction.atomic():  # as in ``loaddata``
            self.assertFalse(connection.disable_constraint_checking())
        with connection.constraint_checks_disabled(), transaction.atomic():
            connection.enable_constraint_checking()
            self.assertTrue(connection.disable_constraint_checking())

    def test_djangos_functions_work_in_queries_and_writes(self):
        Note.objects.update(title=MD5(F("title")), created=datetime(2030, 1, 2, 3, tzinfo=UTC))
        notes = Note.objects.filter(title__regex="^8b04d5e3").order_by("?")
        day = TruncDate("created", tzinfo=UTC)
        self.assertEqual(notes.values_list(day, flat=True).get(), date(2030, 1, 2))
        self.assertEqual(Note.objects.aggregate(each=StdDev("id")), {"each": 0})

    def test_a_random_number_is_stored_as_the_transaction_saw_it(self):
        with transaction.atomic():
            Note.objects.update(title=Random())
            seen = Note.objects.get().title
        self.assertEqual(Note.objects.get().title, seen)
        self.assertTrue(0 <= float(seen) < 1)
        if not connection.is_in_memory_db():  # older releases of Django lack the function
            with transaction.atomic():
                Note.objects.update(title=Func(function="UUIDV4"))
                seen = Note.objects.get().title
            self.assertEqual((Note.objects.get().title, UUID(seen).version), (seen, 4))

    def test_an_iterator_reads_a_large_result_while_its_loop_writes(self):
        Note.objects.bulk_create([Note(title="many") for _ in range(600)], batch_size=100)
        for title, block in ("many", nullcontext), ("next", transaction.atomic):
            seen = []
            with block():
                for note in Note.objects.filter(title=title).order_by("id").iterator(50):
                    seen.append((note.id, type(note.created)))
                    if len(seen) == 100 and not connection.is_in_memory_db():
                        Note.objects.update(title="next" if title == "many" else "last")
                Note.objects.filter(title="many").update(title="next")
                Note.objects.filter(id=self.note.id).update(title="first")
            self.assertEqual(seen, [(self.note.id + 1 + it, datetime) for it in range(600)])

    def test_introspection_omits_internal_tables(self):
        names = connection.introspection.table_names()
        self.assertIn("notes_note", names)
        self.assertEqual([name for name in names if "raftyard" in name], [])
