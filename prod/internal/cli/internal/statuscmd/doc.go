// Package statuscmd implements the commands status and usage.
package statuscmd
