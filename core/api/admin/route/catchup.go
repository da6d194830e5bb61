package route

import (
	"context"
	"fmt"
	"net/http"
)

// AnyOperation is an [Operation] or a [ResourceOperation] with any input and output.
type AnyOperation interface{ describe() *Description }

func (o Operation[In, Out]) describe() *Description { return o.description }

func (o ResourceOperation[In, Out]) describe() *Description { return o.description }

// ExemptFromCatchUp clears Description.CatchesUp. It may be called only during package initialization.
func ExemptFromCatchUp(operations ...AnyOperation) {
	for _, o := range operations {
		o.describe().CatchesUp = false
	}
}

// RequireCatchUp sets Description.CatchesUp. It may be called only during package initialization.
func RequireCatchUp(operations ...AnyOperation) {
	for _, o := range operations {
		o.describe().CatchesUp = true
	}
}

// ExemptOperatorFromCatchUp is like ExemptFromCatchUp, but only for requests from the node's own operator.
func ExemptOperatorFromCatchUp(o AnyOperation) { o.describe().ExemptsOperator = true }

// CatchUpHeader, with the value "true", makes a node catch up before a read.
const CatchUpHeader = "X-Granary-Catch-Up"

// AfterCatchUp returns a read that includes every acknowledged change of buckets and identities, or fails. A client
// that acts on a list must use it, because a stale list looks complete.
func (o Operation[In, Out]) AfterCatchUp() Operation[In, Out] {
	o.asksCatchUp = true
	return o
}

// isOperator reports whether an authorized request came over the local socket, or with the session of a sign-in
// link. No other node can revoke either, and they are the only ways in before the first layout.
func (a *Authenticator) isOperator(r *http.Request) bool {
	_, isSession := a.Sessions.Find(BearerSecret(r), false)
	return isSession || TokenOf(r).Name == ""
}

// AccessClassifier is implemented by the input of an operation of which only some requests can change access.
type AccessClassifier interface{ MayChangeAccess(method string) bool }

// catchUp runs between the decoding of a request and its handler. If the request may change access, it waits until this
// node has every acknowledged change of buckets and identities. Handlers resolve names and search for credentials in
// this node's copy, which the lease alone allows to be several seconds old. A read can ask for the same wait.
func (router *Router) catchUp(ctx context.Context, d *Description, r *http.Request, in any) error {
	isRequested := d.Scope >= ScopeRead && r.Header.Get(CatchUpHeader) == "true"
	catchesUp := d.CatchesUp || isRequested
	if !catchesUp {
		return nil
	}
	if c, ok := in.(AccessClassifier); ok && !c.MayChangeAccess(r.Method) {
		return nil
	}
	if d.ExemptsOperator && router.auth.isOperator(r) {
		return nil
	}
	if err := router.auth.CatchUp(ctx); err != nil {
		return fmt.Errorf("catch up with the cluster: %w", err)
	}
	if TokenOf(r).Name == "" {
		return nil
	}
	_, err := router.auth.authorize(r, d.Scope) // the changes may include the revocation of this token
	return err
}
