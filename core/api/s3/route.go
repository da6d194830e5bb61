package s3

import (
	"net/http"
	"net/url"
	"strings"
	"unicode/utf8"

	"granary/core/store/bucket"
	"granary/core/store/object"
)

// parseTarget parses the query parameters, bucket name and object key of the request.
func (c *request) parseTarget() error {
	var err error
	if c.params, err = parseParams(c.query); err != nil {
		return err
	}
	if err := c.hoistHeaderParams(); err != nil {
		return err
	}
	return c.parseBucketAndKey()
}

// parseBucketAndKey extracts the bucket name and object key from the host and path, and validates them.
func (c *request) parseBucketAndKey() error {
	raw, ok := strings.CutPrefix(c.path, "/")
	if !ok {
		return newError("InvalidURI", "")
	}
	name := c.virtualHostBucket()
	if name == "" {
		name, raw, _ = strings.Cut(raw, "/")
		if name, ok = percentDecode(name, false); !ok {
			return newError("InvalidURI", "")
		}
	}
	key, ok := percentDecode(raw, false)
	switch {
	case !ok:
		return newError("InvalidURI", "")
	case name == "" && key != "":
		return newError("InvalidBucketName", "")
	case name == "":
		return nil
	}
	c.at, c.bucketName, c.key = atBucket, name, object.Key(key)
	if err := bucket.CheckName(name); err != nil {
		return wrapError("InvalidBucketName", "", err).addDetail("BucketName", sanitizeForMessage(name))
	}
	if key == "" {
		return nil
	}
	c.at = atObject
	return checkObjectKey(key)
}

// checkObjectKey checks that an object key is valid UTF-8 and not too long.
func checkObjectKey(key string) error {
	if len(key) > object.KeyMax {
		f := newError("KeyTooLongError", "").addDetail("Size", itoa(int64(len(key))))
		return f.addDetail("MaxSizeAllowed", itoa(object.KeyMax))
	}
	if !utf8.ValidString(key) {
		return newError("InvalidURI", "The key is not valid UTF-8.")
	}
	return nil
}

// virtualHostBucket returns the bucket of a virtual-hosted-style request, or "" for a path-style request.
func (c *request) virtualHostBucket() string {
	host := (&url.URL{Host: c.http.Host}).Hostname()
	for _, root := range c.h.domain {
		n := len(host) - len(root) - 1
		if n > 0 && host[n] == '.' && strings.EqualFold(host[n+1:], root) {
			return strings.ToLower(host[:n])
		}
	}
	return ""
}

// selectOperation determines the S3 operation from the method, resource level, sub-resource parameter and
// copy source header.
func (c *request) selectOperation() error {
	by, err := c.findSubresourceRoute()
	if err != nil {
		return err
	}
	id := by.op
	if id == opNone {
		id = defaultOp(c.http.Method, c.at)
	}
	if _, ok := c.headers["X-Amz-Copy-Source"]; ok {
		switch id {
		case opPutObject:
			id = opCopyObject
		case opUploadPart:
			id = opUploadPartCopy
		}
	}
	if id == opNone {
		return newError("MethodNotAllowed", "").addDetail("Method", sanitizeForMessage(c.http.Method))
	}
	c.opID, c.op = id, &operations[id]
	if o := settingOps[by.name]; o != nil {
		c.op = o
	}
	c.opName = c.op.name
	return nil
}

// findSubresourceRoute returns the route for the request's sub-resource parameter, such as ?cors, or the zero
// value if there is none.
func (c *request) findSubresourceRoute() (chosen subresourceRoute, err error) {
	for _, p := range c.params {
		rows := routesByParam[p.name]
		if len(rows) == 0 {
			continue
		}
		row, err := c.matchSubresourceRoute(rows)
		if err != nil {
			return subresourceRoute{}, err
		}
		if chosen.op != opNone && (chosen.op != row.op || chosen.name != row.name) {
			return subresourceRoute{}, invalidArgument(p.name, p.value,
				"It conflicts with the parameter "+chosen.param+".")
		}
		chosen = row
	}
	return chosen, nil
}

// matchSubresourceRoute returns the route among rows that matches the request's resource level and method.
func (c *request) matchSubresourceRoute(rows []subresourceRoute) (subresourceRoute, error) {
	for _, row := range rows {
		if row.at != c.at || row.method != c.http.Method {
			continue
		}
		if row.op == opNone {
			c.opName = row.name
			f := newError("NotImplemented", "The operation "+row.name+" is not implemented.")
			return subresourceRoute{}, f.addDetail("Operation", row.name)
		}
		return row, nil
	}
	f := newError("MethodNotAllowed",
		"The parameter "+rows[0].param+" is not allowed with this method and resource.")
	return subresourceRoute{}, f.addDetail("Method", sanitizeForMessage(c.http.Method))
}

// defaultOp returns the operation for a method and resource level when there is no sub-resource parameter.
func defaultOp(method string, at resourceLevel) opID {
	switch method {
	case http.MethodGet:
		return [...]opID{opListBuckets, opListObjects, opGetObject}[at]
	case http.MethodHead:
		return [...]opID{opNone, opHeadBucket, opHeadObject}[at]
	case http.MethodPut:
		return [...]opID{opNone, opCreateBucket, opPutObject}[at]
	case http.MethodPost:
		return [...]opID{opNone, opPostObject, opNone}[at]
	case http.MethodDelete:
		return [...]opID{opNone, opDeleteBucket, opDeleteObject}[at]
	}
	return opNone
}
