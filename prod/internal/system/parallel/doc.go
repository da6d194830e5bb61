// Package parallel processes the elements of a sequence concurrently, as far as the line allows.
package parallel
