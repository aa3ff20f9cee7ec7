apiVersion: v2
name: kafka
description: A test fixture that creates objects with the same names as Bitnami's Kafka chart. ../bitnami.py sets its values.
version: 32.4.4
appVersion: 4.0.0
