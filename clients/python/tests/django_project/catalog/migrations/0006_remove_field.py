from django.db import migrations


class Migration(migrations.Migration):
    dependencies = [("catalog", "0005_rename_model")]
    operations = [migrations.RemoveField("Article", "stock")]
