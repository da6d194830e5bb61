// Package route implements what all subjects of the admin API share: the declaration of operations, their
// dispatch, authentication, the audit log entry and errors. It also has the client side of an operation.
//
// [JSON], [Resource] and [Raw] declare an operation from a scope, a pattern and a method of a subject's handler.
// A [Router] passes each request to that method, after an [Authenticator] has checked its token. The method may
// return any error, which [ToError] converts to an [Error] with a stable code.
//
// This package is not public API, and may change at any time.
package route
