"""Only this file knows of majorityd. See docs/guides/celery.md."""

# Celery prefers the environment variable CELERY_BROKER_URL.
CELERY_BROKER_URL = "majorityd://localhost"
CELERY_BROKER_TRANSPORT = "majorityd_celery:Transport"
CELERY_TASK_ACKS_LATE = CELERY_TASK_REJECT_ON_WORKER_LOST = True
CELERY_BROKER_TRANSPORT_OPTIONS = {"prefix": "mysite/"}
CELERY_BEAT_SCHEDULE = {"report": {"task": "mysite.tasks.report", "schedule": 5}}

DEBUG = True
SECRET_KEY = "only for this example"
INSTALLED_APPS = ["mysite"]
ROOT_URLCONF = "mysite.urls"
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3", "OPTIONS": {"timeout": 60}}}
