// Package access authenticates and authorizes S3 requests, and is the only caller of their handlers.
//
// A package hands its handlers out only inside a [Route], which no other package can open. [Gate.Authorize] selects
// the route and checks the operation's action, and only the [Authorization] that it returns can run the handler. A
// handler reaches the object store through that Authorization, and asks it about any further action, such as reading
// the source of a copy. All decisions are made by Authorization.decide.
//
// The objects of DeleteObjects, and the new tags or lock of an object, are in the request's body. If a policy may
// depend on them, their handlers complete the authorization after reading it; see checkBucketAccess.
package access
