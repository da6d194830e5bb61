package mime

// AddrSpecs returns the addresses of an address list field, such as To, in the form local@domain. It omits
// display names and the names of groups.
func (f Field) AddrSpecs() (list []string) {
	for _, a := range appendAddresses(nil, f.Value) {
		if a.domain != "" {
			list = append(list, a.mailbox+"@"+a.domain)
		}
	}
	return list
}
