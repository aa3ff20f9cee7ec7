"""Short-lived applications of the tenants. Each has a new topic, user, producer and group, and is then deleted."""

import itertools
from collections import deque

import access
import deployment
import kube
from faults import OPERATOR_STAYS_UP
from settings import COMPACTED, PLAIN, TIERED
from test_shared_cluster import Team
from workloads import Workloads

INTERVAL_SECONDS = 40
VARIANTS = list(itertools.product(("classic", "consumer"), deployment.TEAMS, ("scram-sha-512", "tls")))
CONFIGS = (PLAIN, TIERED, COMPACTED)


class Churn:
    def __init__(self, workloads: Workloads, teams: dict[str, Team]):
        self.workloads = workloads
        self.teams = teams
        self.deleted_users = deque(maxlen=2)  # the latest with a password and with a certificate

    def cycle(self, number: int) -> None:
        protocol, team_name, mechanism = VARIANTS[number % len(VARIANTS)]
        team = self.teams[team_name]
        config = CONFIGS[number % len(CONFIGS)]
        name = f"temporary-{number}"

        deployment.apply_team_topic(team, name, 1, config)
        login = deployment.create_team_user(team, name, mechanism)
        access.check_confined(self.workloads, team.name, login)
        self.round_trip(login.librdkafka, f"{team.name}.{name}", protocol)

        team.kubectl("delete", "kafkauser", name)
        self.delete_topic(team, name, config)
        access.check_revoked(self.workloads, team.name, login, is_pending=True)
        self.deleted_users.append((team.name, login))
        self.workloads.recorder.count("Topics, users and groups created and deleted, each")

    def round_trip(self, settings: dict, topic: str, protocol: str) -> None:
        """A broker that is cut off has not heard of the new ACLs, so only a denied write is retried."""

        def is_done():
            try:
                self.workloads.probe("round_trip", settings, topic, protocol)
            except kube.Refused as error:
                assert "failed to write" in str(error) and "AUTHORIZATION_FAILED" in str(error), error
                raise
            return True

        kube.until(f"a round trip through {topic}", is_done, 120)

    def delete_topic(self, team: Team, name: str, config: dict) -> None:
        topic = f"{team.name}.{name}"
        with OPERATOR_STAYS_UP:
            # Adding a partition also proves that a restarted operator watches the topic again.
            deployment.apply_team_topic(team, name, 2, config)
            team.kubectl("delete", "kafkatopic", name)
            kube.until(f"{topic} is deleted", lambda: topic not in self.workloads.as_admin("replicas"), 240)

    def check_deleted_users(self) -> None:
        for team, login in list(self.deleted_users):
            access.check_revoked(self.workloads, team, login)
