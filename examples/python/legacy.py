#!/usr/bin/env python3
"""A client for helloworld.Chat, the service of the original exercise. It sends typed lines.

    legacy.py 127.0.0.1:3000

The commands are those of the node (create, connect, list, send, delete), and "listen
NAME", which shows the unread mail of a user. docs/integrations.md says how to generate the stubs.
The client needs the address of one node. That node finds the leader.
"""
import json
import sys

import grpc
from helloworld import helloworld_pb2 as pb
from helloworld import helloworld_pb2_grpc as stubs

TIMEOUT = 15  # seconds; a change of leader takes less than one


def main():
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    with grpc.insecure_channel(sys.argv[1]) as channel:
        chat = stubs.ChatStub(channel)
        for line in sys.stdin:
            line = line.rstrip("\n")
            word, _, rest = line.partition(" ")
            try:
                if word == "listen":
                    answer = chat.listen(pb.User(name=rest), timeout=TIMEOUT)
                else:
                    answer = chat.try_command(pb.Command(command=line), timeout=TIMEOUT)
                out = {"message": answer.message, "name": answer.name}
            except grpc.RpcError as err:
                out = {"error": err.code().name, "details": err.details()}
            print(json.dumps(out), flush=True)


if __name__ == "__main__":
    main()
