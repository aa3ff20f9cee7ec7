"""A pytest plugin: child processes get the default action for SIGHUP and SIGINT, also under `nohup` or in a background job."""

import signal


def pytest_configure():
    for number in (signal.SIGHUP, signal.SIGINT):
        # A child inherits an ignored signal, but not a handler.
        if signal.getsignal(number) == signal.SIG_IGN:
            signal.signal(number, lambda *_: None)
