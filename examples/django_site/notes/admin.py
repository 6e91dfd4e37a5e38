from django.contrib import admin

from examples.django_site.notes.models import Comment, Note


class CommentInline(admin.TabularInline):
    model = Comment
    extra = 1


@admin.register(Note)
class NoteAdmin(admin.ModelAdmin):
    """A note, its comments and the entry in the admin's log are saved in one transaction."""

    list_display = ("title", "created")
    search_fields = ("title",)
    date_hierarchy = "created"
    inlines = (CommentInline,)
