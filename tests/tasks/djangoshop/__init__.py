"""The Django project of long_django.py."""
