FROM python:3.13
COPY app.py /code/app.py
COPY gallery.py /code/gallery.py
