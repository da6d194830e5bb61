// Package cli implements the granary command line, which runs the server and acts as the client of its admin
// API.
//
// A command locates the server through the admin socket in its data directory (--data, by default
// ./granary-data). With --admin URL it connects over TCP instead, using the bearer token in
// GRANARY_ADMIN_TOKEN.
//
// The init and join commands use the server that is running in the data directory. If there is none, they
// start one and keep running, so three commands on three machines create a cluster:
//
//	paris$ granary init --zone paris --advertise paris.example.org
//	lyon$  granary join TOKEN --zone lyon
//	nice$  granary join TOKEN --zone nice
//
// Both save their settings to granary.toml in the data directory, so `granary server` needs no flags
// afterwards.
//
// Output is human-readable text, or JSON with --json. An access key's secret is printed when it is created
// and when --show-secret is set; JSON output includes it only with --show-secret. No command takes a secret
// as an argument, except for single-use join tokens.
//
// The exit code is 0 on success, 1 if the operation was denied or failed (the reason is on standard error), 2
// for an invalid command line or configuration, and 3 if the server stopped itself to protect data.
//
// This package holds the top level of the grammar. The commands are in one internal package for each subject of the
// admin API, such as bucketcmd and peoplecmd, and share the state of the invocation through package app.
package cli
