// Package app holds the state of one invocation of the command line, and what all commands share: the global
// flags, the configuration, input and output, and the clients of the admin API and of S3.
package app
