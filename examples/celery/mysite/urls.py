from django.http import HttpRequest, JsonResponse
from django.urls import path
from django.views.decorators.http import require_POST

from mysite.models import Order
from mysite.tasks import send_mail


@require_POST
def place_order(request: HttpRequest) -> JsonResponse:
    order = Order.objects.create(customer=request.POST.get("customer", ""))
    send_mail.delay_on_commit(order.id, "Your receipt")
    send_mail.apply_async_on_commit([order.id, "How was it?"], countdown=10)
    return JsonResponse({"order": order.id})


urlpatterns = [path("orders", place_order)]
