from django.db import migrations, models


def primary_key():
    return models.BigAutoField(
        auto_created=True, primary_key=True, serialize=False, verbose_name="ID"
    )


class Migration(migrations.Migration):
    initial = True
    operations = (
        migrations.CreateModel(
            "Note",
            [
                ("id", primary_key()),
                ("title", models.CharField(max_length=80)),
                ("created", models.DateTimeField(auto_now_add=True)),
            ],
        ),
        migrations.CreateModel(
            "Comment",
            [
                ("id", primary_key()),
                ("note", models.ForeignKey("notes.Note", on_delete=models.CASCADE)),
                ("text", models.CharField(max_length=200)),
            ],
        ),
    )
