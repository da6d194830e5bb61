# Terraform with its AWS provider, which manages the resources in terraform/main.tf.
export CHECKPOINT_DISABLE=1 TF_IN_AUTOMATION=1 TF_INPUT=0 TF_CLI_ARGS=-no-color
terraform() { "$CACHE/terraform/bin/terraform" "$@"; }

version() {
	echo "$(cut -d= -f2 "$CACHE/terraform/installed"), provider $(cut -d= -f2 "$CACHE/provider-aws/installed")"
}

# expect STATUS PATH checks the response to an anonymous request.
expect() {
	local status
	status=$(curl --silent --output /dev/null --write-out '%{http_code}' "$AWS_ENDPOINT_URL/$2")
	[ "$status" = "$1" ] || { echo "GET /$2: status $status, want $1" >&2 && exit 1; }
}

# converge applies the configuration, and fails if a new plan has any change.
converge() {
	terraform apply -auto-approve "$@" >&2
	terraform plan -detailed-exitcode "$@" >&2
}

create() {
	cp "$SOURCE/terraform/main.tf" .
	terraform init -plugin-dir "$CACHE/provider-aws/plugins" >&2
	converge
	expect 200 terraform-site
	expect 200 terraform-site/index.html
	expect 403 terraform-site/copy.html
}

update() {
	converge -var revised=true
	expect 403 terraform-site
	expect 403 terraform-site/index.html
}

# destroy prints the number of resources.
destroy() {
	terraform destroy -auto-approve -var revised=true | grep -c 'Destruction complete'
}

account() {
	cp -r "$SOURCE/terraform/account" . && cd account
	export TF_VAR_proxy=$AWS_ENDPOINT_URL
	terraform init -plugin-dir "$CACHE/provider-aws/plugins" >&2
	terraform apply -auto-approve -var team=ops >&2
	converge -var team=web
	terraform destroy -auto-approve -var team=web >&2
}
