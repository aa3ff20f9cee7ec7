"""Fixtures for `kubectl ottla adopt`: Apache Kafka clusters laid out like Strimzi's and Bitnami's, their clients and the test steps.

The brokers, Strimzi's CRDs and its Secret config provider are the published ones. Its operators and the Helm chart are stand-ins.
"""
