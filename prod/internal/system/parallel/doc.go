// Package parallel processes the elements of a sequence with a fixed number of goroutines.
package parallel
