DATABASES: dict[str, dict[str, str]] = {}
