// Package refusal declares the error by which the transport tells the status that a peer has rejected this
// node.
//
// This package is not public API, and may change at any time.
package refusal

import "errors"

// ErrNotAdmitted indicates that a peer has proved its identity, and has then rejected this node's key. That
// peer is therefore running. The transport returns it together with rpc.ErrIdentity, which also covers
// another machine at the peer's address.
var ErrNotAdmitted = errors.New("the peer does not admit this node")
