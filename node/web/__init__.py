"""A node's two HTTP APIs: `client_api` (Konsul's endpoints) and `peer_api` (Raft messages).

Both decode requests and pass them to `node.driver`. They share `serving` (the HTTP server), `http` (JSON and error
handling) and `hosts` (Host and Origin checks).

The client API's logic is pure, so the bench can simulate it: `endpoints` (routes), `bodies` (request schemas),
`replies` (errors and redirects) and `descriptions` (status and health).
"""
