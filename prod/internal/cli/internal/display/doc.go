// Package display formats numbers, sizes, times and shell words for the output of the command line.
package display
