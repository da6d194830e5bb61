// Package formatfile reads and writes the FORMAT file, which records the kind, format and feature level of a
// data directory.
package formatfile
