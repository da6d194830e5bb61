// Package phrase formats the counts, lists and commands in the messages of the admin API.
package phrase
