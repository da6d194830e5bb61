package route

import (
	"slices"

	"granary/core/service/diagnosis"
)

// CheckTransport refuses a destination that diagnosis.FindExposedHost reports, unless the operator has set allowHTTP,
// or it is one of the destinations that the setting already has.
func CheckTransport(destination string, allowHTTP bool, stored ...string) error {
	host := diagnosis.FindExposedHost(destination)
	if host == "" || allowHTTP || slices.Contains(stored, destination) {
		return nil
	}
	return BadRequest("%s would be reached without TLS, and is not a private address, so others on the path could "+
		"read or change what is sent: use HTTPS, or add --allow-http (allow_http in the admin API)", host)
}
