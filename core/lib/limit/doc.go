// Package limit shares what a node has among its clients: memory and places by a [Semaphore], requests and
// bytes a second by a [Limiter].
//
// A client has up to two names: its address, and the credential that it shows. Each name counts alone, so
// neither many keys at one address nor one key at many addresses gets more. Clients without a name are not
// told apart.
package limit
