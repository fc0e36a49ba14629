from django.db import migrations


class Migration(migrations.Migration):
    dependencies = [("catalog", "0004_alter_field")]
    operations = [migrations.RenameModel("Product", "Article")]
