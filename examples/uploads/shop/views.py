"""The shop's pages."""

from django.http import HttpRequest, HttpResponse, JsonResponse
from django.urls import path

from shop.models import Order
from shop.tasks import write_receipt

RELEASE = 1


def home(_request: HttpRequest) -> HttpResponse:
    """Say which release answers."""
    return HttpResponse(f"<link rel=stylesheet href=/static/shop.css>release {RELEASE}\n")


def orders(request: HttpRequest) -> HttpResponse:
    """Take an order with its file, or list the files of all orders."""
    if request.method != "POST":
        return JsonResponse({"orders": [order.attachment.url for order in Order.objects.order_by("id")]})
    order = Order.objects.create(attachment=request.FILES["file"])
    write_receipt.delay(order.attachment.name)
    return JsonResponse({"file": order.attachment.url})


urlpatterns = [path("", home), path("orders", orders)]
