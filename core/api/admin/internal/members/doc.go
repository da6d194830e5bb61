// Package members finds and names the members of a cluster for the admin API.
package members
