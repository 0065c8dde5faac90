"""Chromium without a window, for tests of the dashboard."""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from typing import Any

from selenium import webdriver
from selenium.common.exceptions import (
    ElementClickInterceptedException,
    StaleElementReferenceException,
    TimeoutException,
)
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.remote.webdriver import WebDriver
from selenium.webdriver.remote.webelement import WebElement
from selenium.webdriver.support.ui import WebDriverWait

from shoal.lab.lab import Lab

WAIT_SECONDS = 30
NEXT_FRAMES = "requestAnimationFrame(() => requestAnimationFrame(arguments[0]))"


class Page:
    """An open page. Elements are found by CSS selectors."""

    def __init__(self, driver: WebDriver, wait_seconds: float = WAIT_SECONDS) -> None:
        self.driver = driver
        self._wait_seconds = wait_seconds

    def open(self, address: str) -> None:
        """Go to a page of the dashboard, such as `service/ID`."""
        self.driver.execute_script("location.hash = arguments[0]", address)
        self.find(f".{address.partition('/')[0]}-page")
        self.driver.execute_async_script(NEXT_FRAMES)

    def wait_until_loaded(self) -> None:
        """Wait until no part of the page waits for its data."""
        self.wait(lambda: self.all("main[aria-busy=false]"), "everything is loaded")

    def resize(self, width: int, height: int) -> None:
        """Give the page a window of a size, which may be smaller than the browser allows."""
        metrics = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)
        self.driver.execute_async_script(NEXT_FRAMES)

    def use_scheme(self, scheme: str) -> None:
        """Prefer `light` or `dark`."""
        features = [{"name": "prefers-color-scheme", "value": scheme}]
        self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": features})

    def use_language(self, language: str) -> None:
        """Prefer a language from the next time that a page is loaded."""
        agent = self.driver.execute_script("return navigator.userAgent")
        self.driver.execute_cdp_cmd("Emulation.setUserAgentOverride", {"userAgent": agent, "acceptLanguage": language})

    def texts(self, selector: str) -> list[str]:
        """Return the texts of all matching elements, at one moment."""
        script = "return [...document.querySelectorAll(arguments[0])].map((each) => each.innerText)"
        return list(self.driver.execute_script(script, selector))

    def choose(self, selector: str, text: str) -> None:
        """Choose an option of a list."""
        self.click(f"{selector} option", text)

    def ask(self, action: str, value: str = "") -> str:
        """Press the button of an action that asks first; return what the question says."""
        if value:
            self.fill(f"[data-action={action}] input", value)
        # the page may move while the pointer is on its way to the button
        self.wait(lambda: self.all("dialog[open]") or self.click(f"[data-action={action}] button"), action)
        self.find("dialog[open] .primary:enabled")
        return self.find("dialog").text

    def confirm(self) -> None:
        """Run the command of the open question, and wait until it has succeeded."""
        command = self.find("dialog code").text
        self.click("dialog .primary")
        self.succeeded(command)

    def succeeded(self, command: str) -> None:
        """Wait until a command is reported as done or started, and close the report."""
        outcome = self.find(".outcome:not(.running)", command)
        assert outcome.text.startswith(("Done", "Started")), outcome.text
        # the report of a success closes by itself after a while
        self.driver.execute_script("document.querySelector('.outcome .close')?.click()")

    def all(self, selector: str) -> list[WebElement]:
        """Return all matching elements."""
        return self.driver.find_elements("css selector", selector)

    def find(self, selector: str, text: str = "") -> WebElement:
        """Wait for an element that shows a text."""
        return self.wait(lambda: next((each for each in self.all(selector) if text in each.text), None), selector, text)

    def click(self, selector: str, text: str = "") -> None:
        """Click an element, which may be drawn again before the click arrives."""

        def click() -> bool:
            element = self.find(selector, text)
            # not below the bar at the top
            self.driver.execute_script("arguments[0].scrollIntoView({block: 'center'})", element)
            element.click()
            return True

        self.wait(click, selector, text)

    def fill(self, selector: str, value: str) -> None:
        """Replace the text of a field."""

        def fill() -> bool:
            field = self.find(selector)
            field.clear()
            field.send_keys(value)
            return field.get_attribute("value") == value

        self.wait(fill, selector, value)

    def wait(self, condition: Callable[[], Any], *what: object) -> Any:
        """Wait until a condition holds; elements that are replaced meanwhile are looked up again."""
        ignored = [StaleElementReferenceException, ElementClickInterceptedException]
        try:
            return WebDriverWait(self.driver, self._wait_seconds, 0.2, ignored).until(lambda _: condition())
        except TimeoutException:
            raise AssertionError(f"{what}: the page shows {self.find_text()!r}") from None

    def find_text(self) -> str:
        """Return the visible text of the page."""
        return str(self.driver.execute_script("return document.body.innerText"))

    def press(self, *keys: str) -> None:
        """Press keys in whatever has the focus."""
        self.driver.switch_to.active_element.send_keys(*keys)

    def errors(self) -> list[str]:
        """Return what scripts and the content security policy have complained about. The page itself shows refusals."""
        entries = self.driver.get_log("browser")  # type: ignore[no-untyped-call]
        return [entry["message"] for entry in entries if entry["level"] == "SEVERE" and entry["source"] != "network"]


@contextlib.contextmanager
def open_browser(*arguments: str) -> Iterator[WebDriver]:
    """Run Chromium."""
    options = webdriver.ChromeOptions()
    options.binary_location = "/usr/bin/chromium"
    # as root it can't use its sandbox; the tests only open pages of their own
    defaults = ("--headless=new", "--no-sandbox", "--disable-dev-shm-usage", "--window-size=1300,900")
    # nor does it contact any other host
    alone = (
        "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
        "--no-proxy-server",
        "--disable-component-update",
    )
    # without a graphics card, animations take a whole core
    thrifty = ("--disable-gpu", "--force-prefers-reduced-motion")
    # each new page would get a new process, and the browser's own controls are pages too
    unused = "--disable-features=BackForwardCache,RenderDocument,SpareRendererForSitePerProcess,WebUIOmniboxPopup"
    unused += ",WebUIOmniboxAimPopup,InitialWebUI,PreloadTopChromeWebUI"
    for argument in (*defaults, *alone, *thrifty, unused, *arguments):
        options.add_argument(argument)
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
    driver = webdriver.Chrome(options=options, service=Service("/usr/bin/chromedriver"))
    try:
        yield driver
    finally:
        driver.quit()


def environment(lab: Lab) -> dict[str, str]:
    """Return the variables with which the dashboard shows a lab."""
    return os.environ | {"DOCKER_HOST": lab.node("m1").host, "SHOAL_LAB": lab.name}


@contextlib.contextmanager
def running_dashboard(environment: dict[str, str], *flags: str) -> Iterator[str]:
    """Run `shoal dashboard`; provides the address that it prints."""
    command = [sys.executable, "-m", "shoal.cli", "dashboard", "--no-browser", *flags]
    process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env=environment)
    try:
        assert process.stdout is not None
        line = process.stdout.readline()
        found = re.search(r"http\S+", line)
        assert found is not None, line + process.stdout.read()
        yield found[0]
    finally:
        process.terminate()
        process.communicate(timeout=WAIT_SECONDS)
