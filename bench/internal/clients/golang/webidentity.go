package main

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
)

// checkWebIdentity does what ../webidentity/main.py does. Halfway, it prints a line and waits for one, so that the
// caller can kill the node of the first endpoint, which has issued the credentials in use.
func (l library) checkWebIdentity(token, otherToken string, endpoints []string) error {
	connect := func(token, sts string) (bucket, error) {
		file := "token-" + rand.Text()
		if err := errors.Join(os.WriteFile(file, []byte(token+"\n"), 0o600),
			os.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", file), os.Setenv("AWS_ROLE_ARN", roleARNPrefix+"job"),
			os.Setenv("AWS_ENDPOINT_URL_STS", sts), os.Setenv("AWS_ENDPOINT_URL", endpoints[1])); err != nil {
			return nil, err
		}
		return l.webIdentity("artifacts")
	}
	b, err := connect(token, endpoints[0])
	contents := make([][]byte, 40)
	for i := 0; i < len(contents) && err == nil; i++ {
		if i == len(contents)/2 {
			fmt.Println("halfway")
			if _, err := bufio.NewReader(os.Stdin).ReadString('\n'); err != nil {
				return err
			}
		}
		contents[i] = make([]byte, 1000*i)
		rand.Read(contents[i])
		err = b.put(fmt.Sprint("ci/", i), bytes.NewReader(contents[i]), int64(len(contents[i])))
	}
	if err == nil {
		b, err = connect(token, endpoints[2])
	}
	for i := 0; i < len(contents) && err == nil; i++ {
		var got bytes.Buffer
		if err = b.get(fmt.Sprint("ci/", i), &got); err == nil && !bytes.Equal(got.Bytes(), contents[i]) {
			err = fmt.Errorf("ci/%d has different content", i)
		}
	}
	if err != nil {
		return err
	}
	other, err := connect(otherToken, endpoints[2])
	if err == nil {
		err = errors.Join(l.expectRefusal(b, "outside"), l.expectRefusal(other, "ci/other"))
	}
	fmt.Println(l.version(), len(contents))
	return err
}
