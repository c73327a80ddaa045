"""Prints the tokens of Amazon's signer for a time and a key: msk_token.py SECONDS KEY_ID SECRET_KEY [REGION,SESSION_TOKEN]..."""

import datetime
import sys
from unittest import mock

import botocore.auth
from aws_msk_iam_sasl_signer import MSKAuthTokenProvider
from botocore.credentials import CredentialProvider, Credentials


def refuse_network(event, _arguments):
    if event in ("socket.connect", "socket.getaddrinfo", "socket.sendto"):
        raise RuntimeError("the signer must not use the network")


class Given(CredentialProvider):
    def __init__(self, credentials):
        super().__init__()
        self.credentials = credentials

    def load(self):
        return self.credentials


sys.addaudithook(refuse_network)
seconds, key_id, secret_key, *cases = sys.argv[1:]
now = datetime.datetime.fromtimestamp(int(seconds), datetime.timezone.utc)
with mock.patch.object(botocore.auth, "get_current_datetime", return_value=now):
    for case in cases:
        region, session_token = case.split(",")
        given = Given(Credentials(key_id, secret_key, session_token or None))
        print(MSKAuthTokenProvider.generate_auth_token_from_credentials_provider(region, given)[0])
