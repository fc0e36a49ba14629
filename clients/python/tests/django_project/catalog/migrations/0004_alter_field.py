from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("catalog", "0003_rename_field")]
    operations = [
        migrations.AlterField("Product", "id", models.BigAutoField(primary_key=True)),
        migrations.AlterField("Product", "price", models.DecimalField(max_digits=12, decimal_places=2)),
    ]
