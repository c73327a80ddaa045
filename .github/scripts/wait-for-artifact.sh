#!/usr/bin/env bash
# Usage: wait-for-artifact.sh ARTIFACT JOB SECONDS
#
# Waits until the job JOB of this workflow run has uploaded ARTIFACT. Exits with 1 if the job ends without it, or after SECONDS.
# This replaces `needs` for a job that may never start: GitHub keeps a job in its queue for 24 hours, and `timeout-minutes`
# does not count that time. The token in GH_TOKEN needs the permission `actions: read`.
set -euo pipefail
artifact=$1 job=$2 limit=$3

# Prints names from a list of this run. A failed request prints nothing, so the next round repeats it.
names() {
    timeout 60 gh api --paginate "repos/$GITHUB_REPOSITORY/actions/runs/$GITHUB_RUN_ID/$1?per_page=100" --jq "$2" || true
}

while true; do
    # The jobs come first, because the job may upload its artifact and end between the two requests.
    ended=$(names jobs '.jobs[] | select(.status == "completed") | .name')
    uploaded=$(names artifacts '.artifacts[].name')

    if grep -qxF "$artifact" <<<"$uploaded"; then
        echo "The job '$job' has uploaded $artifact."
        exit 0
    fi
    # The list is empty only after a failed request, because the Linux jobs have uploaded their artifacts.
    if [ -n "$uploaded" ] && grep -qxF "$job" <<<"$ended"; then
        echo "::warning::The job '$job' has ended without uploading $artifact."
        exit 1
    fi
    if [ "$SECONDS" -ge "$limit" ]; then
        echo "::warning::The job '$job' has not uploaded $artifact within $limit seconds."
        exit 1
    fi
    sleep 30
done
