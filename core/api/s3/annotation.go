package s3

// listAnnotations handles the S3 ListObjectAnnotations operation. Annotations cannot be written, so the list of
// every object is empty. The AWS CLI requests it before a multipart copy with --copy-props all.
func (c *request) listAnnotations() error {
	pageLimit, err := c.parsePageLimit("max-annotation-results")
	if err != nil {
		return err
	}
	info, err := c.objects.Head(c.ctx, c.bucket.ID, c.key, c.version)
	if err != nil {
		return err
	}

	if id := versionIDOf(&c.bucket, info.VersionName); id != "" {
		c.setHeader("X-Amz-Object-Version-Id", id)
	}
	return c.sendXMLResult(func(d *xmlWriter) {
		d.openRoot("ListObjectAnnotationsOutput")
		d.open("Annotations")
		d.close("Annotations")
		d.writeText("Bucket", c.bucketName)
		d.writeText("Key", string(c.key))
		d.writeTextIfNotEmpty("AnnotationPrefix", c.params.get("annotation-prefix"))
		d.writeInt("MaxAnnotationResults", int64(pageLimit))
		d.writeInt("AnnotationCount", 0)
		d.close("ListObjectAnnotationsOutput")
	})
}
