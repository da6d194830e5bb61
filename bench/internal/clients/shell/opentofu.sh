# OpenTofu, which keeps its state and the state's lock in a bucket. Its backend checks the access key with STS.
export TF_IN_AUTOMATION=1 TF_INPUT=0 TF_CLI_ARGS=-no-color TF_VAR_writers=4
tofu() { "$CACHE/opentofu/bin/tofu" "$@"; }

version() { cut -d= -f2 "$CACHE/opentofu/installed"; }

compete() {
	local i pids=() found
	cp "$SOURCE/opentofu/main.tf" .
	tofu init >&2
	for ((i = 0; i < TF_VAR_writers; i++)); do
		tofu apply -auto-approve -lock-timeout=5m -target "terraform_data.writer[$i]" >&2 &
		pids+=($!)
	done
	for i in "${pids[@]}"; do wait "$i"; done
	found=$(tofu state list | wc -l)
	[ "$found" = "$TF_VAR_writers" ] || { echo "the state has $found resources, want $TF_VAR_writers" >&2 && exit 1; }
	curl --silent --fail --request DELETE --aws-sigv4 "aws:amz:$AWS_REGION:s3" \
		--user "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' \
		"$AWS_ENDPOINT_URL/$BUCKET/shared.tfstate"
	echo "$found"
}
