// Package tcp is the production transport. It implements [rpc.Transport] with TLS 1.3 over TCP.
//
// A node is identified by its Ed25519 key. Each side presents a self-signed certificate, of which only the
// public key is used; the validity dates are ignored because node clocks may be wrong. Both sides check the
// key during the handshake: the client expects the key of its target, and the server calls the admission
// function. An unknown node is disconnected at that point and leaves no state behind. Only a client that sets
// rpc.Target.AnyPeer accepts any key.
//
// ALPN negotiates the connection's class, "granary-meta/1", "granary-bulk/1" or "granary-tunnel/1". Session
// tickets are disabled. In TLS 1.3, the client finishes its handshake before the server has checked the
// client's key, so the server confirms admission with the byte '+'. Dial waits for that byte, and can
// therefore report a rejection. A relayed connection is the same TLS session, carried by another connection.
//
// The kernel sizes buffers and windows within tcp_rmem and tcp_wmem. TCP_NODELAY is set. Parallel connections
// use a congestion control algorithm without pacing, because BBR would spread a burst over a round trip.
//
// Tests built with failpoint-toolexec can use the failpoints write (before a Write sends), read (after a Read
// receives), and key-created, key-synced and key-renamed (between the durable steps of LoadOrCreateNodeKey). Each
// injects the error named by its value.
package tcp
