//! The user that a token authenticates.

/// The audience that a token must be for, so that one that is meant for another service counts for nothing here.
pub const AUDIENCE: &str = "holdfast";

/// A user, as the API server names one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TokenUser {
    /// The name. That of a ServiceAccount is `system:serviceaccount:NAMESPACE:NAME`.
    pub name: String,
    /// The groups that the user belongs to.
    pub groups: Vec<String>,
    /// The Node of the Pod that the token was made for, if it was made for one.
    pub node: Option<String>,
    /// The UID of that Node, if the Node existed when the token was made.
    pub node_uid: Option<String>,
    /// The UID of the Pod that the token was made for, if it was made for one.
    pub pod_uid: Option<String>,
}
