from django.db import models


class Order(models.Model):
    customer = models.TextField()


class Mail(models.Model):
    """Stands for a mail server."""

    order = models.ForeignKey(Order, models.CASCADE)
    subject = models.TextField()
