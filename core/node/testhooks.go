package node

// ListLocalRecordsForTest returns the keys and key prefixes of all declared local records.
func ListLocalRecordsForTest() (vitalKeys, disposableKeys []string) {
	for _, record := range localRecords {
		if record.class == vital {
			vitalKeys = append(vitalKeys, record.prefix)
		} else {
			disposableKeys = append(disposableKeys, record.prefix)
		}
	}
	return vitalKeys, disposableKeys
}
