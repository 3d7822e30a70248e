import time

from celery import shared_task
from celery.utils.log import get_task_logger

from mysite.models import Mail, Order

log = get_task_logger(__name__)


@shared_task
def send_mail(order_id: int, subject: str) -> None:
    time.sleep(0.5)  # The mail server is slow.
    Mail.objects.create(order_id=order_id, subject=subject)


@shared_task
def report() -> None:
    log.warning("%d orders, %d mails", Order.objects.count(), Mail.objects.count())
