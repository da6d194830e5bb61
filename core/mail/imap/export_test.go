package imap

// Samples has every command, for the tests outside the package.
var Samples = samples
