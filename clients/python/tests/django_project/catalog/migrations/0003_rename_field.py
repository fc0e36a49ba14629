from django.db import migrations


class Migration(migrations.Migration):
    dependencies = [("catalog", "0002_add_field")]
    operations = [migrations.RenameField("Product", "title", "name")]
