//! The text of a Kubernetes client error, for logs, events and conditions.

/// The API server's message and reason. The client's own text repeats them in a debug dump.
pub fn describe(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.to_string(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use kube::core::Status;

    #[test]
    fn a_rejection_is_described_once() {
        let error = kube::Error::Api(Status::failure("exceeded quota", "Forbidden").boxed());
        assert_eq!(super::describe(&error), "exceeded quota: Forbidden");
    }
}
