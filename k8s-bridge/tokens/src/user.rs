//! The user that a token authenticates.

/// The required audience of a token, so that a token for another service is rejected.
pub const AUDIENCE: &str = "holdfast";

/// An authenticated Kubernetes user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TokenUser {
    /// The name. That of a ServiceAccount is `system:serviceaccount:NAMESPACE:NAME`.
    pub name: String,
    /// The groups that the user belongs to.
    pub groups: Vec<String>,
    /// The Node of the token's Pod, if the token is bound to a Pod.
    pub node: Option<String>,
    /// The UID of that Node, if the Node existed when the token was issued.
    pub node_uid: Option<String>,
    /// The UID of the token's Pod, if the token is bound to a Pod.
    pub pod_uid: Option<String>,
}
