//! Builds a list of records in steps. Each step sees the image that results from the previous steps.

use ottla_quorum::{MetadataImage, MetadataRecord};

/// An image and the records that led to it.
pub(crate) struct Draft {
    image: MetadataImage,
    records: Vec<MetadataRecord>,
}

impl Draft {
    /// Begins with `image`, and without records.
    pub(crate) fn new(image: &MetadataImage) -> Self {
        Self { image: image.clone(), records: Vec::new() }
    }

    /// The image after all steps so far.
    pub(crate) fn image(&self) -> &MetadataImage {
        &self.image
    }

    /// Adds the records of a step, which are based on [`Draft::image`].
    pub(crate) fn push(&mut self, records: impl IntoIterator<Item = MetadataRecord>) {
        for record in records {
            self.image.apply(&record).expect("records fit the image that they were made on");
            self.records.push(record);
        }
    }

    /// All records.
    pub(crate) fn into_records(self) -> Vec<MetadataRecord> {
        self.records
    }
}
