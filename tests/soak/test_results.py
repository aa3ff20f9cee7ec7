"""Failures reach the results, and the page shows them."""

from xml.etree import ElementTree

import page
import pytest
from levels import MEMORY, Level
from recorder import Recorder, Stopped
from results import LATENCY, THROUGHPUT, Results, Span

pytestmark = pytest.mark.fast


def test_a_failure_in_the_background_ends_the_run():
    recorder = Recorder(Results("run"))
    with pytest.raises(Stopped), recorder.repeating("round", 0.01, lambda number: 1 / (2 - number)):
        recorder.sleep_until(60)

    (problem,) = recorder.results.problems
    assert problem.endswith("round 2: division by zero")


def test_a_run_that_failed_before_any_sample_has_a_page():
    html = page.html(Results("run", problems=["<b>lost</b>"]))
    assert "<h1>Failed</h1>" in html and "&lt;b&gt;lost" in html


def test_a_short_run_does_not_claim_to_be_free_of_leaks():
    assert "<h1>Passed</h1>" in page.html(Results("run", levels=[Level("memory", 1, 1, True)]))
    assert "<h1>Passed, but too short" in page.html(Results("run", levels=[Level("memory", 1, 9, False)]))


def test_a_day_fits_into_a_small_image_with_its_faults_in_place():
    results = Results("run", spans=[Span("lost PVC", "a & b", 43_200, 86_400)])
    for at in range(0, 86_400, 10):
        results.sample(MEMORY, "broker 0", at, at % 70)
        results.sample(LATENCY, "plain", at, at % 900)

    svg = page.svg(results)
    bar = ElementTree.fromstring(svg).find("{*}g/{*}rect")
    assert float(bar.get("x")) == float(bar.get("width")) == page.WIDTH / 2
    assert "broker 0" in svg and len(svg) < 50_000


def test_downsampling_keeps_peaks_and_adds_up_overlapping_rounds():
    series = [(0, 10), (1, 10), (1.5, 40), (2, 8)]
    assert page.downsample(series, 2, LATENCY) == [(0, 40), (2, 8)]
    assert page.downsample(series, 2, THROUGHPUT) == [(0, 30), (2, 4)]
