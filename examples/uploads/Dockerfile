FROM python:3.13
COPY requirements.txt /app/
RUN pip install --no-cache-dir -r /app/requirements.txt
COPY shop /app/shop
ENV PYTHONPATH=/app
ENV DJANGO_SETTINGS_MODULE=shop.settings
CMD ["python3", "-m", "gunicorn", "--bind", "0.0.0.0:8000", "--workers", "2", "shop.wsgi"]
