// Package client is a Go client for the K2V API. It works over an *http.Client or any other [HTTPDoer], such as
// the simulator's.
//
// To update an item, a client sends the causality token that it received when reading. Values that other
// clients wrote in the meantime are kept as concurrent values, and the next reader receives and merges all of
// them: see [Client.Update].
//
// This package is part of granary's public API.
package client
