package request

// The limits of a request, in bytes unless stated otherwise. Package object defines the limits on objects.
const (
	// headerBytesMax limits the total size of a request's header names and values.
	headerBytesMax = 32 << 10
	// storedHeadersMax limits the total size of the standard headers stored with an object.
	storedHeadersMax = 4 << 10
	// paramsMax limits the number of query parameters.
	paramsMax = 256
	// formFieldBytesMax limits the fields that precede the file in PostObject. The policy may use up to
	// auth.PolicyMax of this.
	formFieldBytesMax = 64 << 10
	// formFieldsMax limits the number of fields in a PostObject form.
	formFieldsMax = 200
)
