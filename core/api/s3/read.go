package s3

import (
	"io"
	"net/http"
	"strings"

	"granary/core/store/object"
)

// getObject handles GetObject. It sends the response header only after the first block has been read.
func (c *request) getObject() error {
	s, err := c.parseRequestedRange()
	if err != nil {
		return err
	}
	if err := c.checkResponseOverrides(); err != nil {
		return err
	}
	o, err := c.objects.Get(c.ctx, c.bucket.ID, c.key, c.objectGetOptions(s))
	if err != nil {
		return err
	}
	defer o.Close()
	info := o.Info()
	e, err := c.checkConditionsAndResolveRange(o, &info, s)
	if err != nil {
		return err
	}
	var body io.ReadCloser = http.NoBody
	if e.length > 0 {
		if body, err = o.Open(c.ctx, e.off, e.length); err != nil {
			return err
		}
		defer body.Close()
	}
	c.sendObjectResponseHeader(&info, s, e)
	return c.streamBody(body, e.length)
}

// metadataOnlyOptions returns options for a Get that reads the object's metadata and part list but no data.
func (c *request) metadataOnlyOptions() object.GetOptions {
	return object.GetOptions{Offset: object.ObjectMax, SSEC: c.ssec, Version: c.version}
}

// headObject handles HeadObject. It opens the object only to locate a part or to check an SSE-C key.
func (c *request) headObject() error {
	s, err := c.parseRequestedRange()
	if err != nil {
		return err
	}
	if err := c.checkResponseOverrides(); err != nil {
		return err
	}
	var info object.Info
	var o Object
	if s.part > 0 || c.ssec != nil {
		if o, err = c.objects.Get(c.ctx, c.bucket.ID, c.key, c.metadataOnlyOptions()); err != nil {
			return err
		}
		defer o.Close()
		info = o.Info()
	} else if info, err = c.objects.Head(c.ctx, c.bucket.ID, c.key, c.version); err != nil {
		return err
	} else if info.Encrypted {
		return object.ErrEncrypted
	}
	e, err := c.checkConditionsAndResolveRange(o, &info, s)
	if err != nil {
		return err
	}
	c.sendObjectResponseHeader(&info, s, e)
	return nil
}

// checkConditionsAndResolveRange checks the preconditions of a read and returns the byte range to send. o may
// be nil unless s
// selects a part.
func (c *request) checkConditionsAndResolveRange(o Object, info *object.Info, s requestedRange) (byteRange, error) {
	if err := c.reauthorizeIfTagsChanged(&c.bucket, actionForVersion(c.op.action, c.version), info,
		c.policyTags); err != nil {
		return byteRange{}, err
	}
	if err := c.checkConditions(info); err != nil {
		return byteRange{}, err
	}
	if s.ranged && !c.ifRangeMatches(info) {
		s = requestedRange{}
	}
	e, err := s.resolveInObject(o, info.Size)
	if f, ok := err.(*apiError); ok && f.name == "InvalidRange" {
		f.addDetail("RangeRequested", sanitizeForMessage(strings.Join(c.headers["Range"], ",")))
		c.setHeader("Content-Range", "bytes */"+itoa(info.Size))
	}
	return e, err
}

// sendObjectResponseHeader sends the status and headers of a GetObject or HeadObject response.
func (c *request) sendObjectResponseHeader(info *object.Info, s requestedRange, e byteRange) {
	c.setObjectHeaders(info)
	if s.part > 0 && info.Parts > 0 {
		c.setHeader("X-Amz-Mp-Parts-Count", itoa(int64(info.Parts)))
	}
	// A part has its own checksum. A range that covers the object has the object's, unless it was requested as
	// the only part of an object whose checksum is composite.
	composite := len(info.Checksums) > 0 && info.Checksums[0].Type != fullObject
	if e.length == info.Size && (s.part == 0 || !composite) {
		e.sums = info.Checksums
	}
	if mode := c.headers["X-Amz-Checksum-Mode"]; len(mode) > 0 && strings.EqualFold(mode[0], "ENABLED") {
		c.setChecksumHeaders(e.sums)
	}
	c.writeHeader(c.setContentRange(e, info.Size), e.length)
}

// streamBody sends n bytes from r as the response body. If r yields fewer, the response is aborted.
func (c *request) streamBody(r io.Reader, n int64) error {
	if n == 0 {
		return nil
	}
	if w, ok := r.(io.WriterTo); ok {
		sent, err := w.WriteTo(c.w)
		return c.finishStream(sent, n, err)
	}
	buf := c.h.bufferPool.get()
	defer c.h.bufferPool.put(buf)
	buf = buf[:cap(buf)]
	var sent int64
	for sent < n {
		k, err := r.Read(buf[:min(int64(len(buf)), n-sent)])
		if k > 0 {
			wrote, werr := c.w.Write(buf[:k])
			sent += int64(wrote)
			if werr != nil {
				return c.finishStream(sent, n, werr)
			}
		}
		if err != nil {
			return c.finishStream(sent, n, err)
		}
	}
	return c.finishStream(sent, n, nil)
}

// finishStream counts the bytes sent and returns an error if the body is incomplete.
func (c *request) finishStream(sent, want int64, err error) error {
	c.sent += sent
	if sent == want {
		return nil
	}
	if err == nil || err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return wrapError("InternalError",
		"The response was truncated after "+itoa(sent)+" of "+itoa(want)+" bytes.", err)
}
